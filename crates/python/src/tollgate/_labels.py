"""Conversion of integer and boolean label values to text."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

from tollgate.models import AcquireRequest


def label_text(value: object) -> object:
    """Converts an integer or boolean to its JSON text. Other values are left for the node to validate."""
    if isinstance(value, bool):
        return "true" if value else "false"
    return str(int(value)) if isinstance(value, int) else value


def with_text_labels(body: Any) -> Any:
    """Converts the label values in a request body, so that `42` and `"42"` are one key in every cache."""
    if isinstance(body, AcquireRequest):
        return replace(body, labels=text_labels(body.labels)) if body.labels else body
    if not isinstance(body, Mapping):
        return body
    if "labels" in body:
        return {**body, "labels": text_labels(body["labels"])}
    if isinstance(body.get("requests"), Sequence):
        return {**body, "requests": [with_text_labels(request) for request in body["requests"]]}
    return body


def text_labels(labels: Any) -> Any:
    """A copy of the labels with text values."""
    if type(labels) is not dict and not isinstance(labels, Mapping):
        return labels
    texts = {**labels}
    for name, value in texts.items():
        if type(value) is not str:
            texts[name] = label_text(value)
    return texts
