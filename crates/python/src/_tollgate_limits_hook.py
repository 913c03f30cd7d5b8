"""Registers `tollgate://` when a program imports the `limits` package, which has no plugin discovery.

`tollgate_limits.pth` imports this module at interpreter startup, so it must load nothing else until then.
PYTEST_DONT_REWRITE: without this marker, pytest warns that the module is already imported.
"""

from __future__ import annotations

import sys

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Sequence
    from importlib.machinery import ModuleSpec
    from types import ModuleType


class _Finder:
    """Lets the other finders locate `limits`, and extends its loader."""

    def find_spec(self, name: str, path: Sequence[str] | None, target: ModuleType | None = None) -> ModuleSpec | None:
        if name != "limits":
            return None
        from importlib.machinery import SourceFileLoader

        class Loader(SourceFileLoader):
            def exec_module(self, module: ModuleType) -> None:
                super().exec_module(module)
                _register(module)

        later = [finder for finder in sys.meta_path[sys.meta_path.index(self) + 1 :] if hasattr(finder, "find_spec")]
        spec = next(filter(None, (finder.find_spec(name, path, target) for finder in later)), None)
        if spec is not None and type(spec.loader) is SourceFileLoader:
            spec.loader = Loader(name, spec.loader.path)
        return spec


def _register(limits: ModuleType) -> None:
    # An application's own `limits.py`, or an unsupported version, is left untouched.
    if "limits.storage" in sys.modules and str(getattr(limits, "__version__", "")).startswith("5."):
        import tollgate.limits_storage  # noqa: F401


sys.meta_path.insert(0, _Finder())
