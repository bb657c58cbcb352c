"""Fault injection for RabbitMQ applications. pytest loads the `ferret` fixture from `ferret_chaos.plugin`."""

from .cluster import Ferret
from .process import FerretError, FerretWarning

__all__ = ["Ferret", "FerretError", "FerretWarning"]
