"""The steps that scenarios are written in. Importing a module registers its steps."""

from . import checks, devices, server, users
from .syntax import run_step

__all__ = ["checks", "devices", "run_step", "server", "users"]
