// Connects an element to a chart source.

import type { ReactiveController, ReactiveControllerHost } from "lit";
import type { ChartSource } from "./source.ts";

/** Keeps a source live while the element is on the page, and renders the element again after each change. */
export class SourceController implements ReactiveController {
  readonly #host: ReactiveControllerHost;
  readonly #current: () => ChartSource | null | undefined;
  #source: ChartSource | null | undefined;
  #unsubscribe: (() => void) | undefined;
  #isConnected = false;

  /** `current` returns the element's source, which may change between renders. */
  constructor(host: ReactiveControllerHost, current: () => ChartSource | null | undefined) {
    this.#host = host;
    this.#current = current;
    host.addController(this);
  }

  hostConnected(): void {
    this.#isConnected = true;
    this.#host.requestUpdate();
  }

  hostUpdate(): void {
    this.#follow(this.#isConnected ? this.#current() : null);
  }

  hostDisconnected(): void {
    this.#isConnected = false;
    this.#follow(null);
  }

  #follow(source: ChartSource | null | undefined): void {
    if (source === this.#source) return;
    this.#unsubscribe?.();
    this.#source = source;
    this.#unsubscribe = source?.subscribe(() => this.#host.requestUpdate());
  }
}
