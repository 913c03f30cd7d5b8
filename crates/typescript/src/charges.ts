/** The charges that a limiter remembers. Beyond it, those of the least recently charged key cannot be refunded. */
const MAX_CHARGES = 10_000;
/** Visitors can choose long keys, so a charge counts once for each part of this length. */
const KEY_PART_LENGTH = 256;

export interface Charge {
  amount: number;
  /** The time after which a refund is impossible, on the caller's clock. */
  expiresAtMs: number;
  /** Absent for a hit that Tollgate did not count. Its refund must not take another hit's place. */
  reserved?: { reservation: string; unit: string };
}

/** The recent charges of this process. The libraries refund by key, but the server refunds by reservation. */
export class Charges {
  /** Both the keys and each key's charges are ordered from oldest to newest. */
  private readonly byKey = new Map<string, Charge[]>();
  private size = 0;

  add(key: string, charge: Charge, nowMs: number): void {
    const charges = this.byKey.get(key) ?? [];
    charges.push(charge);
    this.byKey.delete(key);
    this.byKey.set(key, charges);
    this.size += weight(key);

    for (const [oldest, held] of this.byKey) {
      while (held[0] && (this.size > MAX_CHARGES || held[0].expiresAtMs <= nowMs)) this.remove(oldest, 0, 1);
      if (held.length > 0) break;
    }
  }

  /** Removes and returns the newest charges that together cover `amount`, or `undefined` if there are too few. */
  take(key: string, amount: number, nowMs: number): Charge[] | undefined {
    const charges = this.byKey.get(key) ?? [];
    let start = charges.length;
    for (let missing = amount; missing > 0; ) {
      const charge = charges[--start];
      if (charge === undefined || charge.expiresAtMs <= nowMs) return undefined;
      missing -= charge.amount;
    }
    return this.remove(key, start, charges.length).reverse();
  }

  forget(key: string): void {
    this.remove(key, 0, MAX_CHARGES);
  }

  private remove(key: string, start: number, count: number): Charge[] {
    const charges = this.byKey.get(key) ?? [];
    const removed = charges.splice(start, count);
    this.size -= removed.length * weight(key);
    if (charges.length === 0) this.byKey.delete(key);
    return removed;
  }
}

function weight(key: string): number {
  return Math.max(Math.ceil(key.length / KEY_PART_LENGTH), 1);
}
