// Registers a patient's insurance card from a scan or a typed code.

import type { TemplateResult } from "lit";
import { type Api, scanField, t } from "consilium-web/portal/parts/kit.ts";

/** Renders the scan field. After a scan, it opens `page` for the card's coverage. */
export const cardScan = (api: Api, page: string): TemplateResult => scanField({
  label: t("claims.scan"),
  hint: t("claims.scan.hint"),
  scan: async (code, key) => {
    const { id } = await api.post<{ id: string }>("cards", { code }, key);
    location.hash = `#/${page}/${id}`;
  },
});
