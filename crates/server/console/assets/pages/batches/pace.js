// Measures a batch's rate from successive reads. An event stream per batch would exhaust the browser's connections.

import { fmt } from "../../kit.js";

/** The period that the rate averages over. It spans the waves in which slow models finish. */
const WINDOW_MS = 60_000;

/** A shorter measurement is mostly noise. */
const MIN_SPAN_MS = 900;

export class Pace {
  /** @type {{atMs: number, done: number}[]} */
  #samples = [];

  /**
   * Records a read. Returns the messages per second and the time left, each `null` while it is unknown.
   * @param {any} batch
   * @param {number} atMs
   */
  observe(batch, atMs) {
    const done = batch.succeeded + batch.failed;
    // A retry lowers the count, which invalidates earlier samples.
    const isContinuous = batch.status === "in_progress" && this.#samples.every((sample) => sample.done <= done);
    this.#samples = this.#samples.filter((sample) => isContinuous && atMs - sample.atMs <= WINDOW_MS);
    this.#samples.push({ atMs, done });

    const [first] = this.#samples;
    const rate = atMs - first.atMs < MIN_SPAN_MS ? null : ((done - first.done) * 1000) / (atMs - first.atMs);
    const leftMs = rate ? Math.ceil((batch.request_count - batch.response_count) / rate) * 1000 : null;
    return { rate, leftMs };
  }
}

/** @param {number | null} rate Messages per second. */
export const formatRate = (rate) => (rate && rate < 1 ? `${fmt.compact(rate * 60)}/min` : fmt.rate(rate));
