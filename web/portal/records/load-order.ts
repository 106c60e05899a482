// Orders what a patient's login downloads, because everything shares one slow connection: first her prescriptions and her next
// appointment, then her chart, and then what is less urgent, such as her bills.

import { pause } from "../../client/rpc.js";

/** An institution that does not answer delays the later downloads by at most this time. */
const WAIT_MS_MAX = { prescriptions: 8_000, records: 20_000 };
/** The connection counts as slow if the prescriptions take longer than this. */
const SLOW_CONNECTION_MS = 2_000;

/** A download that later ones wait for. They do not wait unless it has begun. */
class Stage {
  readonly #waitMsMax: number;
  #current: PromiseWithResolvers<void> | undefined;

  constructor(waitMsMax: number) {
    this.#waitMsMax = waitMsMax;
  }

  begin(): void {
    this.#current ??= Promise.withResolvers();
  }

  end(): void {
    this.#current?.resolve();
    this.#current = undefined;
  }

  async ended(): Promise<void> {
    await pause(0); // The page that is opening may be about to begin the stage.
    await Promise.race([this.#current?.promise, pause(this.#waitMsMax)]);
  }
}

export const homePrescriptions = new Stage(WAIT_MS_MAX.prescriptions);
export const firstRecords = new Stage(WAIT_MS_MAX.records);

/** Resolves when the less urgent downloads may begin. On a fast connection, they do not wait for the chart. */
export async function afterUrgentContent(): Promise<void> {
  const startMs = performance.now();
  await homePrescriptions.ended();
  if (performance.now() - startMs > SLOW_CONNECTION_MS) await firstRecords.ended();
}
