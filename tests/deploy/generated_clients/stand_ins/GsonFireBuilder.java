package io.gsonfire;

import com.google.gson.GsonBuilder;

/** Debian lacks this library. Only schemas with a discriminator need more of it. */
public class GsonFireBuilder {
    public GsonBuilder createGsonBuilder() {
        return new GsonBuilder();
    }
}
