"""Framework-independent parts of the middleware, and the routing of each framework."""
