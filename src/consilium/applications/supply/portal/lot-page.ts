// The base class of the shelf and recall pages. Each lists lots, and shows one lot with its packs and actions at "#/PAGE/ID".

import { html, nothing } from "lit";
import { actionButton, backLink, form, formatDate, scanField, summaryList, t, tag, worklist, WorkPage } from "consilium-web/portal/parts/kit.ts";
import { conditionTag, isUnfit, lotTitle, quantityText, type ShelfLot } from "./lots.ts";

interface Pack {
  serial: string;
  case: string;
  is_quarantined: boolean;
}

interface LotDetails {
  packs: Pack[];
  is_truncated: boolean;
  supplier: string | null;
}

const mayRelease = (lot: ShelfLot): boolean => !isUnfit(lot) && Number(lot.quarantined) > 0;

export abstract class LotPage<Lot extends ShelfLot> extends WorkPage {
  protected readonly application = "supply";
  protected override refreshIntervalMs = 30_000;
  protected abstract readonly pageName: "shelf" | "recalls";
  protected lots: Lot[] = [];
  #details: LotDetails | undefined;

  protected abstract list(): unknown;
  /** Returns further rows for the summary of a lot. */
  protected abstract facts(lot: Lot): [string, unknown][];
  /** Renders what only this page offers for a lot. */
  protected abstract extras(lot: Lot): unknown;

  override async load(): Promise<void> {
    this.lots = await this.api.get<Lot[]>(this.pageName === "shelf" ? "lots" : "recalls");
    const lot = this.#selected();
    this.#details = lot && (await this.api.get<LotDetails>(`lots/${lot.lot_id}`));
  }

  override view(): unknown {
    const lot = this.#selected();
    return lot && this.#details ? this.#lotView(lot, this.#details) : this.list();
  }

  #selected(): Lot | undefined {
    return this.lots.find((lot) => lot.lot_id === this.path[0]);
  }

  /** Quarantines the rest of a lot. If it is recalled, this also reports the quantity to the issuer of the recall. */
  protected quarantineButton(lot: Lot): unknown {
    const isRecalled = lot.condition === "recalled";
    return actionButton({
      label: t(isRecalled ? "stock.quarantineAndReport" : "stock.quarantineAll"),
      subject: lotTitle(lot),
      run: async (key) => {
        await this.api.post(`lots/${lot.lot_id}/quarantine`, {}, key);
        if (isRecalled) await this.report(lot, `${key}-2`);
        await this.refresh(t(isRecalled ? "stock.quarantinedAndReported" : "stock.quarantined", { lot: lotTitle(lot) }));
      },
    });
  }

  protected async report(lot: Lot, key: string): Promise<void> {
    await this.api.post(`lots/${lot.lot_id}/recall-response`, undefined, key);
  }

  #lotView(lot: Lot, details: LotDetails): unknown {
    const canScan = details.packs.length > 0;
    return html`${backLink(`#/${this.pageName}`, t(`${this.pageName}.back`))}
      <h2>${lotTitle(lot)}</h2>
      ${summaryList([
        [t("stock.status"), conditionTag(lot.condition)],
        [t("stock.expiry"), lot.expiry ? formatDate(lot.expiry) : t("verdict.noExpiry")],
        [t("stock.gtin"), html`<span class="code">${lot.gtin}</span>`],
        [t("stock.onShelf"), quantityText(lot.quantity, lot.unit)],
        [t("stock.inQuarantine"), quantityText(lot.quarantined, lot.unit)],
        [t("stock.dispensed"), quantityText(lot.dispensed, lot.unit)],
        ...this.facts(lot),
      ])}
      ${canScan ? scanField({
        label: t("stock.scanToQuarantine"), hint: t("stock.scanToQuarantineHint"), button: t("stock.quarantine"),
        scan: async (code, key) => {
          await this.api.post(`lots/${lot.lot_id}/quarantine`, { code }, key);
          await this.refresh();
          return t("stock.packQuarantined", { left: quantityText(this.#selected()?.quantity ?? "0", lot.unit) });
        },
      }) : nothing}
      <div class="stock-actions">
        ${Number(lot.quantity) > 0 ? this.quarantineButton(lot) : nothing}${mayRelease(lot) ? this.#releaseButton(lot) : nothing}
      </div>
      ${this.extras(lot)}
      ${canScan ? this.#packs(lot, details) : nothing}
      ${Number(lot.quarantined) > 0 ? this.#disposal(lot, details.supplier) : nothing}`;
  }

  /** Releases one pack, or else all of the lot. */
  #releaseButton(lot: Lot, pack?: Pack): unknown {
    return actionButton({
      label: t(pack ? "stock.release" : "stock.releaseAll"),
      subject: pack?.serial,
      run: async (key) => {
        const code = pack && `https://id.gs1.org/01/${lot.gtin}/21/${encodeURIComponent(pack.serial)}`;
        await this.api.post(`lots/${lot.lot_id}/release`, { code }, key);
        await this.refresh(t("stock.released"));
      },
    });
  }

  #packs(lot: Lot, details: LotDetails): unknown {
    const place = (pack: Pack): string => t(pack.is_quarantined ? "stock.inQuarantine" : "stock.onShelf");
    return html`<h2>${t("stock.packs")}</h2>
      ${worklist<Pack>({
        name: "packs", caption: t("stock.packs"), empty: "", rows: details.packs, key: (pack) => pack.serial, isTruncated: details.is_truncated,
        columns: [
          { label: t("stock.serial"), type: "code", value: (pack) => pack.serial },
          { label: t("stock.case"), type: "code", value: (pack) => pack.case, exportOnly: !details.packs.some((pack) => pack.case) },
          { label: t("stock.location"), filter: true, value: place, render: (pack) => tag(place(pack), pack.is_quarantined ? "neutral" : "info") },
        ],
        actions: mayRelease(lot) ? (pack) => (pack.is_quarantined ? this.#releaseButton(lot, pack) : nothing) : undefined,
      })}`;
  }

  #disposal(lot: Lot, supplier: string | null): unknown {
    const quantity = quantityText(lot.quarantined, lot.unit);
    const returns = supplier === null ? [] : [{ value: "return", label: t("stock.returnTo", { supplier }) }];
    return html`<h2>${t("stock.disposal")}</h2>
      ${form({
        button: t("stock.record"),
        isDestructive: true,
        fields: [{ name: "way", type: "radios", label: t("stock.disposalOf", { quantity }), choices: [...returns, { value: "destruction", label: t("stock.destroy") }] }],
        submit: async (values, key) => {
          const way = values.text("way");
          await this.api.post(`lots/${lot.lot_id}/${way}`, undefined, key);
          if (lot.condition === "recalled") await this.report(lot, `${key}-2`);
          await this.navigate(`#/${this.pageName}`, t(`stock.done.${way}`, { quantity, lot: lotTitle(lot) }));
        },
      })}`;
  }
}
