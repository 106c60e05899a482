// The portal's menu. Pages with the same `group` share one entry, and appear as tabs above each of those pages.

import { html, nothing, type TemplateResult } from "lit";
import type { Listed } from "./areas.js";
import { t } from "./parts/language.js";

/** This group comes last, after the groups that applications add. */
const LAST_GROUP = "settings";

const entryOf = (page: Listed): string => page.group ?? page.name;
const visible = (pages: Listed[]): Listed[] => pages.filter((page) => !page.isHidden);

/** Renders one link for each group, and one for each page without a group. A line separates sections. */
export function mainMenu(pages: Listed[], current: Listed): TemplateResult[] {
  const firstPages = visible(pages).filter((page, index, all) => all.findIndex((other) => entryOf(other) === entryOf(page)) === index);
  return firstPages
    .toSorted((a, b) => Number(a.group === LAST_GROUP) - Number(b.group === LAST_GROUP))
    .map((page, index, all) => {
      const state = page === current ? "page" : entryOf(page) === entryOf(current) ? "true" : "false";
      const divider = index > 0 && page.section !== all[index - 1].section ? html`<hr>` : nothing;
      return html`${divider}<a href="#/${page.name}" aria-current=${state}>${t(page.group ? `menu.${page.group}` : `${page.name}.nav`)}</a>`;
    });
}

/** Renders the tabs of the current page's group, if the group has several pages. */
export function subMenu(pages: Listed[], current: Listed): TemplateResult | typeof nothing {
  const siblings = visible(pages).filter((page) => page.group && page.group === current.group);
  if (siblings.length < 2) return nothing;
  return html`<nav class="tabs" aria-label=${t(`menu.${current.group}`)}>
    ${siblings.map((page) => html`<a href="#/${page.name}" aria-current=${page === current ? "page" : "false"}>${t(`${page.name}.nav`)}</a>`)}
  </nav>`;
}
