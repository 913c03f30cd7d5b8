"""Rate limiting, caching, deduplication and retries for LLM calls, compatible with the legacy optimiser.

```python
rate_limiter = get_advanced_rate_limiter()
result = rate_limiter.make_rate_limited_call(
    func=my_llm_function, func_name="generate_code", args=(prompt,), kwargs={"temperature": 0.1},
    context="code_generation"
)
```

`python -m tollgate.llm --help` shows the commands.
"""

from tollgate.llm._settings import Settings
from tollgate.llm._system import (
    AdvancedRateLimitSystem,
    get_advanced_rate_limiter,
    make_rate_limited_call,
    optimize_api_call,
)

#: Legacy alias of `make_rate_limited_call`.
make_optimized_llm_call = make_rate_limited_call

__all__ = [
    "AdvancedRateLimitSystem",
    "Settings",
    "get_advanced_rate_limiter",
    "make_optimized_llm_call",
    "make_rate_limited_call",
    "optimize_api_call",
]
