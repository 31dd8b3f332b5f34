"""Imitate a subclass of a store that wraps its connections, for example to trace them."""

from types import SimpleNamespace


def wrap_connections(monkeypatch, store_class):
    """Leave the store's connections only the methods of the `Connection` protocol."""
    open_connection = store_class._open_connection

    def open_wrapper(store):
        connection = open_connection(store)
        return SimpleNamespace(execute=connection.execute, close=connection.close)

    monkeypatch.setattr(store_class, "_open_connection", open_wrapper)
