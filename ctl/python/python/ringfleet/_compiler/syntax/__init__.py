"""The syntax walker, which compiles statements, expressions and calls. It asks the table about the library's types."""
