"""Legacy import paths. To migrate, prefix each legacy import with `tollgate.compat.`."""
