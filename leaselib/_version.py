"""The package version. Packaging, the CLI and instance records all read it from here."""

__version__ = "2.3.0.dev0"
