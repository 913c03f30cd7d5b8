"""Tests that the generated calls and models match the node's OpenAPI document."""

from __future__ import annotations

import ast
import inspect
import json
import sys
import urllib.request
from pathlib import Path

from processes import Node

from tollgate import AsyncClient, Client, calls

PACKAGE = Path(inspect.getfile(calls)).parent
sys.path.append(str(Path(__file__).parent.parent / "tools"))


def without_docs(text: str) -> str:
    """The syntax tree of a module without its docstrings, so that a better description breaks no test."""
    tree = ast.parse(text)
    for node in ast.walk(tree):
        if isinstance(node, (ast.Module, ast.ClassDef, ast.FunctionDef)) and ast.get_docstring(node) is not None:
            del node.body[0]
    return ast.dump(tree)


def test_calls_and_models_are_those_of_the_node(node: Node) -> None:
    import generate_api

    with urllib.request.urlopen(f"{node.url}/openapi.json") as answer:
        generated = generate_api.generate(json.load(answer))
    for name, text in generated.items():
        is_current = without_docs((PACKAGE / name).read_text()) == without_docs(text)
        assert is_current, f"the API has changed: regenerate {name} with tools/generate_api.py"


def test_both_clients_have_a_method_for_every_call() -> None:
    names = {
        name
        for name, member in vars(calls).items()
        if inspect.isfunction(member) and member.__module__ == calls.__name__
    }
    assert len(names) > 70
    for client in (Client, AsyncClient):
        assert names <= set(dir(client))
