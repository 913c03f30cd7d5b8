package org.openapitools.jackson.nullable;

/** Debian lacks this library. The default client needs it only to compile. */
public record JsonNullable<T>(T get, boolean isPresent) {
    public static <T> JsonNullable<T> of(T value) {
        return new JsonNullable<>(value, true);
    }

    public static <T> JsonNullable<T> undefined() {
        return new JsonNullable<>(null, false);
    }

    public T orElse(T other) {
        return isPresent ? get : other;
    }
}
