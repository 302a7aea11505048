"""The errors of a race."""


class SetupError(Exception):
    """The race cannot start. The message says what to do about it."""


class RunFailed(Exception):
    """One run produced no valid figures. The message is the cause."""


class Overloaded(RunFailed):
    """The server did not keep up with the rate of an open loop."""
