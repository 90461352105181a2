"""The API for writing actors: the decorators, `Ctx`, and the windows and sketches that a state can hold."""
