// A menu of actions, such as a banner's *More*.

import { html, type TemplateResult } from "lit";
import { icon } from "./icons.ts";

/** Renders a button that drops down a list of controls. The list closes after a choice, on Escape, and when the focus leaves it. */
export function menu(label: unknown, content: unknown, className = ""): TemplateResult {
  const close = (event: Event) => ((event.currentTarget as HTMLElement).closest("details")!.open = false);
  const onKey = (event: KeyboardEvent) => {
    if (event.key !== "Escape") return;
    close(event);
    (event.currentTarget as HTMLElement).querySelector("summary")?.focus();
  };
  const onBlur = (event: FocusEvent) => {
    const details = event.currentTarget as HTMLElement;
    // Safari does not focus a button on a click, so the pointer also keeps the list open.
    if (!details.contains(event.relatedTarget as Node) && (event.relatedTarget || !details.matches(":hover"))) close(event);
  };
  return html`<details class="menu" @keydown=${onKey} @focusout=${onBlur}><summary class=${className}>${label}${icon("expand")}</summary>
    <div class="menu-list" @click=${close}>${content}</div></details>`;
}
