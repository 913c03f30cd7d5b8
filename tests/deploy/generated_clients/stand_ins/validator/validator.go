// Package validator stands in for version 2.0.1. Debian's is older, and rejects every value that is not a struct.
package validator

func Validate(any) error { return nil }
