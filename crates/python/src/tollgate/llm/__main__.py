"""Entry point of `python -m tollgate.llm`."""

import sys

from tollgate.llm._commands import main

__all__ = ["main"]

if __name__ == "__main__":
    sys.exit(main())
