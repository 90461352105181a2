"""An actor class without the checks that its decorators add: fields share their lists, and hold numbers of any size."""

import copy
import enum

from ringfleet._actors.handlers import handlers
from ringfleet._layouts.checks import checked
from ringfleet._layouts.types import F32, F64, declaration, encode, record_type


def _converting(ty):
    """Returns a `__setattr__` with the manual's two conversions: an int becomes an equal float, and `f32` rounds."""

    def set_field(self, name, value):
        field = ty.fields.get(name)
        if field == F32:
            value = checked(F32, value, name)
        elif field == F64 and value == float(value):
            value = float(value)
        object.__setattr__(self, name, value)

    return set_field


class Plain:
    """An actor of the class `Actor` among these variables of a module, which no other code may use."""

    def __init__(self, names):
        self.names, self.handlers = names, handlers(names["Actor"])
        self.initial = names["Actor"]()
        for cls in {it for it in names.values() if declaration(it) and it.__module__ == "__main__"}:
            ty = record_type(cls)
            del cls.__setattr__, cls.__setstate__
            if F32 in ty.fields.values() or F64 in ty.fields.values():
                cls.__setattr__ = _converting(ty)
        self.restart()

    def restart(self):
        self.actor = copy.deepcopy(self.initial)

    def own(self, value):
        """Returns a copy of a value from another load of the module."""
        if isinstance(value, enum.Enum):
            return self.names[type(value).__name__][value.name]
        if declaration(type(value)):
            return self.names[type(value).__name__](**{name: self.own(it) for name, it in vars(value).items()})
        if isinstance(value, list) or type(value) is tuple:
            return (list if isinstance(value, list) else tuple)(map(self.own, value))
        return copy.deepcopy(value)

    def send(self, message, ctx):
        """Returns the bytes of the new state."""
        handler = self.handlers[type(message).__name__]
        handler.function(*(self.actor, self.own(message), ctx)[: 2 + handler.takes_ctx])
        return encode(record_type(type(self.actor)), self.actor)
