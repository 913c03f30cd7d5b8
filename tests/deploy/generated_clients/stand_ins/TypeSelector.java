package io.gsonfire;

/** The client imports this type, but does not use it. */
public interface TypeSelector {}
