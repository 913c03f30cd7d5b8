import { UnavailableError } from "./errors.js";

/** Calls that may wait for a slot. Further calls fail immediately. */
const MAX_WAITING = 10_000;

/** Bounds the calls in flight, and with them the connections. */
export class Slots {
  private readonly waiting = new Set<() => void>();

  constructor(private free: number) {}

  /** Waits for a slot, in order of arrival. The caller must `release` it. */
  async take(signal: AbortSignal): Promise<void> {
    if (this.free > 0) {
      this.free -= 1;
      return;
    }
    if (this.waiting.size >= MAX_WAITING) {
      throw new UnavailableError(`${MAX_WAITING} calls already wait for a connection`, { maybeCharged: false });
    }

    await new Promise<void>((resolve, reject) => {
      this.waiting.add(resolve);
      signal.addEventListener("abort", () => this.waiting.delete(resolve) && reject(signal.reason), { once: true });
    });
  }

  release(): void {
    const [next] = this.waiting;
    if (next === undefined) {
      this.free += 1;
      return;
    }
    this.waiting.delete(next);
    next();
  }
}
