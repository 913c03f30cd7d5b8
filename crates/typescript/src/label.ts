const MAX_LABEL_BYTES = 256;
const DIGEST_PREFIX = "sha256:";
/** Control characters and unpaired surrogates, which the server rejects. */
const FORBIDDEN = /[\p{Cc}\p{Cs}]/u;

/** Returns a distinct, valid label value for any text: the text itself if possible, and otherwise its digest. */
export async function labelValue(text: string): Promise<string> {
  const encoder = new TextEncoder();
  if (encoder.encode(text).length <= MAX_LABEL_BYTES && !FORBIDDEN.test(text) && !text.startsWith(DIGEST_PREFIX)) {
    return text;
  }

  // JSON escapes unpaired surrogates, which UTF-8 would all replace with the same character.
  const digest = await crypto.subtle.digest("SHA-256", encoder.encode(JSON.stringify(text)));
  return DIGEST_PREFIX + Array.from(new Uint8Array(digest), (byte) => byte.toString(16).padStart(2, "0")).join("");
}
