package org.openapitools.jackson.nullable;

import com.fasterxml.jackson.databind.module.SimpleModule;

/** Lets the library `native` compile. Unlike the real module, it does not omit undefined fields, so that client is not run. */
public class JsonNullableModule extends SimpleModule {}
