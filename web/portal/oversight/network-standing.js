// Whether the network works, by what one node says of itself (`node.status`): what the next block waits for, if anything.

/**
 * "works" with everybody, or "without" some of them; "waits" for those who are away, of whom `missing` must come back; "alone" where
 * this node reaches nobody; "trouble" with a `reason` of its own.
 * @typedef {{kind: "works" | "without" | "waits" | "alone" | "trouble", away: any[], missing: number, spare: number, reason: string}} Standing
 */

/** So many of n validators decide together (docs/internals/consensus.md). @param {number} n */
export const quorumOf = (n) => Math.ceil((n + Math.floor((n - 1) / 3) + 1) / 2);

/** @param {any} status @returns {Standing} */
export function standingOf({ validators, role, healthy, reason }) {
  // An observer talks to some validators alone: that it does not reach the others says nothing of them.
  const away = role === "validator" ? validators.filter((one) => !one.connected) : [];
  const spare = validators.length - away.length - quorumOf(validators.length);
  const found = { away, missing: Math.max(0, -spare), spare: Math.max(0, spare), reason };
  if (spare < 0) return { ...found, kind: away.length === validators.length - 1 ? "alone" : "waits" };
  if (!healthy) return { ...found, kind: "trouble" };
  return { ...found, kind: away.length ? "without" : "works" };
}

/**
 * Since when each is away that is, by key: a moment that does not move while it lasts.
 * @param {any} status @param {Map<string, number>} before
 */
export function absences({ validators, clock }, before) {
  const nowMs = clock?.time_ms ?? Date.now();
  const away = validators.filter((one) => !one.connected);
  return new Map(away.map(({ key, away_s: awayS = 0 }) => [key, before.get(key) ?? nowMs - awayS * 1000]));
}
