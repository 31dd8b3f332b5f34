"""Adapters for web frameworks and monitoring tools. Each module requires the package that it is named after."""
