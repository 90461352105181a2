"""Abstract values, control flow, memory and operators. Nothing here walks syntax or knows a type of `library`."""
