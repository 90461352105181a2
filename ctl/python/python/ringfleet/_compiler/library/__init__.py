"""The types and functions of Python and NumPy that handlers can use. Their list is closed: add no further library."""

from ..core.table import Library
from . import arrays, builtin, containers, context, lists, number_methods, standard, summaries, text, times
from .arrays import numpy_values

LIBRARY = Library(
    # The first row that answers decides. So `"%s" % array` is text, and NumPy's scalars precede Python's numbers.
    types=(
        text.TEXT,
        text.CHARACTERS,
        arrays.ARRAYS,
        arrays.SCALARS,
        number_methods.NUMBERS,
        containers.CONTAINERS,
        containers.VIEWS,
        lists.LISTS,
        times.TIMES,
        summaries.SUMMARIES,
        context.CONTEXT,
        context.TABLES,
        standard.MODULES,
    ),
    call=builtin.call,
    takes_iterators=builtin.takes_iterators,
    refusal_cause=builtin.refusal_cause,
    numpy_binary=numpy_values.binary,
    before_numpy_comparison=numpy_values.before_comparison,
)
