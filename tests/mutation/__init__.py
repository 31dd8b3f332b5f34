"""Mutation tests of the Lua and SQL code, which mutmut cannot mutate."""
