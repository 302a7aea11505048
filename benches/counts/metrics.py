"""Reads counters from a node's /metrics page."""

import re

from .errors import Failure


def total(page: str, name: str, **labels: str) -> int:
    """Returns the sum of the counter's series that have these labels. Fails if there is none."""
    series = re.findall(rf"^{name}(?:\{{(.*)\}})? (\S+)$", page, re.MULTILINE)
    wanted = {f'{label}="{value}"' for label, value in labels.items()}
    values = [round(float(value)) for found, value in series if wanted <= set(found.split(","))]
    if not values:
        raise Failure(f"/metrics has no {name}{{{','.join(sorted(wanted))}}}")
    return sum(values)
