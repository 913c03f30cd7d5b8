import assert from "node:assert/strict";
import { test } from "node:test";
import { Charges } from "../dist/esm/charges.js";

/** Charges `key` `count` times, and returns how many of those charges can be refunded at `nowMs`. */
function refundable(key, count, nowMs) {
  const charges = new Charges();
  for (let added = 0; added < count; added++) charges.add(key, { amount: 1, expiresAtMs: 100 }, 0);
  let refunded = 0;
  while (charges.take(key, 1, nowMs)) refunded++;
  return refunded;
}

test("a limiter remembers 10,000 charges, or fewer for long keys, until they expire", () => {
  assert.equal(refundable("ann", 10_500, 99), 10_000);
  assert.equal(refundable("k".repeat(25_600), 500, 99), 100);
  assert.equal(refundable("ann", 5, 100), 0);
});

test("a new charge evicts the expired ones", () => {
  const charges = new Charges();
  charges.add("ann", { amount: 1, expiresAtMs: 100 }, 0);
  charges.add("bob", { amount: 1, expiresAtMs: 200 }, 100);
  assert.equal(charges.take("ann", 1, 0), undefined);
  assert.equal(charges.take("bob", 1, 0).length, 1);
});
