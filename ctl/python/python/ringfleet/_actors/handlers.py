"""Finds the handlers of an actor class."""

from __future__ import annotations

from dataclasses import dataclass
from types import FunctionType

from .._layouts import hints
from .._layouts.types import FieldError, evaluate
from .decorators import actor_declaration, is_message


@dataclass(frozen=True)
class Handler:
    function: FunctionType
    message: type
    takes_ctx: bool


class HandlerError(FieldError):
    """A method `on_...` is no handler."""

    def __init__(self, cause: str, function: FunctionType) -> None:
        super().__init__(f"{function.__qualname__}: {cause}")
        self.cause, self.function = cause, function


def handlers(cls: type) -> dict[str, Handler]:
    """By the name of the message."""
    declared = actor_declaration(cls)
    found: dict[str, Handler] = {}
    members = {name: member for base in reversed(cls.__mro__) for name, member in vars(base).items()}
    for name, function in members.items():
        if not name.startswith("on_") or not isinstance(function, FunctionType):
            continue
        parameters = list(hints.signature(function).parameters.values())
        advice = f"write `def {name}(self, m: Message, ctx: rf.Ctx)`, where the class has @rf.message"
        if len(parameters) not in (2, 3) or any(it.kind > it.POSITIONAL_OR_KEYWORD for it in parameters):
            raise HandlerError(f"a handler takes a message and the context; {advice}", function)
        try:
            message = evaluate(parameters[1].annotation, function.__globals__, declared.names)
        except FieldError as error:
            raise HandlerError(error.cause, function) from None
        if not isinstance(message, type) or not is_message(message):
            raise HandlerError(f"the annotation of `{parameters[1].name}` names no message; {advice}", function)
        if other := found.get(message.__name__):
            raise HandlerError(
                f"`{other.function.__name__}` handles {message.__name__} already; merge the two, or declare another message",
                function,
            )
        found[message.__name__] = Handler(function, message, len(parameters) == 3)
    return found
