"""Compiles an actor class to a package. See `docs/internals/packages.md`.

The compiler is an abstract interpreter. It walks a handler's syntax tree with a `Value` in place of each Python
object: a type, a constant if one is known, and for an integer an interval. As it goes, it appends IR statements to a
`Flow`. Every call is inlined. Variables are in SSA form, with phi functions where paths join, and a loop is compiled
repeatedly, with widening, until its phis reach a fixed point.

Two kinds of error appear throughout. `flow.refuse` rejects the program with a `CompileError`. `flow.fault` emits code
that fails at run time, where CPython would raise. After a fault or a jump, `PathEnded` unwinds to the enclosing branch.

`package.py` is the entry point. Below it are four layers, and each imports only from those before it in this table:

| layer | job | start with |
|---|---|---|
| `prelude` | builtins that are written in the subset, and inlined | `__init__` |
| `core` | the IR, abstract values, control flow, memory, alias analysis, operators | `values`, `flow`, `table` |
| `syntax` | statements, expressions and calls | `statements` |
| `library` | builtins, `Ctx`, lists, and a folder each for arrays, containers, text and times | `__init__` |

`package.py` gives each `Flow` the two things that a lower layer needs from a higher one: the table of the library's
types, and the function that inlines a call. Within a layer, modules may be mutually recursive, as the language is: an
expression has calls, and an inlined call has statements. They import each other as modules.
"""
