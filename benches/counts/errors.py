"""The failures that are reported as a message, without a traceback."""


class Failure(Exception):
    """A measurement cannot be made, and another attempt would not help."""


class Unsupported(Failure):
    """A meter cannot observe a workload."""


class Disturbed(Failure):
    """The nodes did not do the work that was to be counted, for example because they were too slow to keep a leader."""
