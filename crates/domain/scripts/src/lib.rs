//! Runs the Lua scripts of rate limit libraries on counters.
