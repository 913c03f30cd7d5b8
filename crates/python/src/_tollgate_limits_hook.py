"""Registers `tollgate://` when a program imports the `limits` package, which has no plugin discovery.

`tollgate_limits.pth` imports this module at the startup of every program, so it loads nothing else until one uses
the scheme. That includes `__future__`, so annotations are quoted.
PYTEST_DONT_REWRITE: without this marker, pytest warns that the module is already imported.
"""

import sys

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Sequence
    from importlib.machinery import ModuleSpec
    from types import ModuleType

_SCHEMES = ("tollgate", "tollgates", "async+tollgate", "async+tollgates")


class _Finder:
    """Lets the other finders locate `limits`, and extends its loader."""

    def __init__(self) -> None:
        self._is_searching = False

    def find_spec(
        self, name: str, path: "Sequence[str] | None" = None, target: "ModuleType | None" = None
    ) -> "ModuleSpec | None":
        if name != "limits" or self._is_searching:
            return None
        # Another hook may delegate to all finders too. The import lock of the module serializes the searches.
        self._is_searching = True
        try:
            finders = [finder for finder in sys.meta_path if hasattr(finder, "find_spec")]
            spec = next(filter(None, (finder.find_spec(name, path, target) for finder in finders)), None)
        finally:
            self._is_searching = False
        # A program's own `limits.py` is left untouched.
        if spec is not None and spec.submodule_search_locations:
            _extend(spec)
        return spec


def _extend(spec: "ModuleSpec") -> None:
    from importlib.machinery import SourceFileLoader

    class Loader(SourceFileLoader):
        def exec_module(self, module: "ModuleType") -> None:
            super().exec_module(module)
            _register(module)

    if type(spec.loader) is SourceFileLoader:
        spec.loader = Loader(spec.name, spec.loader.path)


def _register(limits: "ModuleType") -> None:
    schemes = getattr(sys.modules.get("limits.storage"), "SCHEMES", None)
    if isinstance(schemes, dict) and str(vars(limits).get("__version__")).startswith("5."):
        for scheme in _SCHEMES:
            schemes.setdefault(scheme, _storage)


def _storage(uri: str, **options: object) -> object:
    """Stands in for a storage class. Importing the real ones replaces it."""
    from importlib.util import find_spec

    # Checked without an import, which would run the program's module.
    found = find_spec("tollgate")
    if found is None or not found.submodule_search_locations:
        from limits.errors import ConfigurationError

        problem = f"{found.origin} hides it; rename that file" if found else "it is not installed"
        raise ConfigurationError(f"this storage needs the package `tollgate`, but {problem}")

    from tollgate.limits_storage import AsyncTollgateStorage, TollgateStorage

    kind = AsyncTollgateStorage if uri.lower().startswith("async+") else TollgateStorage
    return kind(uri, **options)  # type: ignore[arg-type]


sys.meta_path.insert(0, _Finder())
