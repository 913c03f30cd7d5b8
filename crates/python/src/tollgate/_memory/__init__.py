"""The in-process node behind `memory://`. Times are Unix nanoseconds unless a name gives another unit."""
