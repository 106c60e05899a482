// Tracks which of an item's abnormal values have been on the screen, so that a long panel cannot be acknowledged half read.

import type { ReactiveController, ReactiveControllerHost } from "lit";

const FINDINGS = ".item-content [data-finding]";
/** The buttons that stay at the bottom of a narrow window cover this much of it. */
const FOOTER_MARGIN = "0px 0px -72px 0px";
const VISIBLE_SHARE = 0.9;

export class SeenFindings implements ReactiveController {
  readonly #host: HTMLElement;
  readonly #seen = new WeakSet<Element>();
  readonly #visibility = new IntersectionObserver((entries) => {
    for (const { target, intersectionRatio } of entries) if (intersectionRatio >= VISIBLE_SHARE) this.#seen.add(target);
  }, { threshold: VISIBLE_SHARE, rootMargin: FOOTER_MARGIN });
  readonly #changes = new MutationObserver(() => {
    this.#visibility.disconnect();
    for (const finding of this.#unseen) this.#visibility.observe(finding);
  });

  constructor(host: HTMLElement & ReactiveControllerHost) {
    this.#host = host;
    host.addController(this);
  }

  get #unseen(): Element[] {
    return [...this.#host.querySelectorAll(FINDINGS)].filter((finding) => !this.#seen.has(finding));
  }

  hostConnected(): void {
    this.#changes.observe(this.#host, { childList: true, subtree: true });
  }

  hostDisconnected(): void {
    this.#changes.disconnect();
    this.#visibility.disconnect();
  }

  /** Scrolls to the first value that has not been on the screen, and returns whether there was one. */
  revealNext(): boolean {
    const [finding] = this.#unseen;
    finding?.scrollIntoView({ block: "center" });
    if (finding) this.#seen.add(finding); // A long conclusion may never fit on the screen.
    return Boolean(finding);
  }
}
