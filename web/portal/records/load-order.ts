// Orders what a patient's login downloads, because everything shares one slow connection: first her prescriptions and her next
// appointment, then her chart, and then what is less urgent, such as her bills.

import { pause } from "../../client/rpc.js";

/** An institution that does not answer delays the later downloads by at most this time. */
const WAIT_MS_MAX = 6_000;

/** A download that later ones wait for. They do not wait unless it has begun. */
class Stage {
  #ended: Promise<unknown> = Promise.resolve();

  /** Begins the stage, and returns the function that ends it. */
  begin(): () => void {
    const { promise, resolve } = Promise.withResolvers<void>();
    this.#ended = promise;
    return resolve;
  }

  async ended(): Promise<void> {
    await pause(0); // The page that is opening may be about to begin the stage.
    await Promise.race([this.#ended, pause(WAIT_MS_MAX)]);
  }
}

export const homePrescriptions = new Stage();
export const firstRecords = new Stage();

/** Resolves when the less urgent downloads may begin. */
export const afterUrgentContent = (): Promise<void> => homePrescriptions.ended().then(() => firstRecords.ended());
