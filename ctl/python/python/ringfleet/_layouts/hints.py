"""Reads annotations. From Python 3.14 on they are evaluated when they are read, and may name what is not defined yet."""

from __future__ import annotations

import inspect
import sys
from collections.abc import Callable
from typing import Any

if sys.version_info >= (3, 14):
    import annotationlib

    def of_class(cls: type) -> dict[str, Any]:
        return annotationlib.get_annotations(cls, format=annotationlib.Format.FORWARDREF)

    def signature(function: Callable[..., Any], *, follow_wrapped: bool = True) -> inspect.Signature:
        return inspect.signature(
            function, follow_wrapped=follow_wrapped, annotation_format=annotationlib.Format.FORWARDREF
        )

    def resolved(reference: Any) -> object:
        """Returns what a forward reference names by now, or else its text."""
        try:
            return reference.evaluate()
        except NameError:
            return reference.__forward_arg__

else:

    def of_class(cls: type) -> dict[str, Any]:
        return inspect.get_annotations(cls)

    def signature(function: Callable[..., Any], *, follow_wrapped: bool = True) -> inspect.Signature:
        return inspect.signature(function, follow_wrapped=follow_wrapped)

    def resolved(reference: Any) -> object:
        return reference.__forward_arg__
