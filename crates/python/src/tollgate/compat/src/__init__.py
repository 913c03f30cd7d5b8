"""Parent package for legacy import paths."""
