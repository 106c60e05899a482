// The types that the routes return for lots, and the table columns that all three pages share.

import { type Column, number, t, tag, type Tone } from "consilium-web/portal/parts/kit.ts";

export type Condition = "good" | "undated" | "expiring" | "expired" | "recalled";

export interface LotLine {
  lot_id: string;
  gtin: string;
  product: string;
  lot: string;
  expiry: string | null;
  condition: Condition;
  /** A decimal number of `unit`, or of packs if `unit` is empty. */
  quantity: string;
  unit: string;
}

export interface ShelfLot extends LotLine {
  quarantined: string;
  dispensed: string;
}

const TONES: Record<Condition, Tone> = { good: "good", undated: "neutral", expiring: "warning", expired: "bad", recalled: "bad" };

export const productName = (item: { product: string; gtin: string }): string => item.product || t("stock.unnamed", { gtin: item.gtin });

export const lotTitle = (line: LotLine): string =>
  line.lot ? t("stock.productLot", { product: productName(line), lot: line.lot }) : productName(line);

export const conditionTag = (condition: Condition): unknown => tag(t(`stock.condition.${condition}`), TONES[condition]);

export const isUnfit = (line: LotLine): boolean => line.condition === "recalled" || line.condition === "expired";

export const quantityText = (quantity: string, unit: string): string =>
  unit ? `${number(Number(quantity))} ${unit}` : t("stock.packCount", { count: Number(quantity) });

export const quantityColumn = <Row extends LotLine>(label: string, quantity: (row: Row) => string): Column<Row> => ({
  label,
  type: "number",
  value: (row) => Number(quantity(row)),
  render: (row) => `${number(Number(quantity(row)))} ${row.unit}`.trim(),
});

/** Returns the columns for product, lot number and expiry date, followed by `others` and the columns that only the export has. */
export const lotColumns = <Row extends LotLine>(...others: Column<Row>[]): Column<Row>[] => [
  { label: t("stock.product"), value: productName },
  { label: t("stock.lot"), type: "code", value: (row) => row.lot },
  { label: t("stock.expiry"), type: "date", value: (row) => row.expiry },
  ...others,
  { label: t("stock.unit"), value: (row) => row.unit, exportOnly: true },
  { label: t("stock.gtin"), type: "code", value: (row) => row.gtin, exportOnly: true },
];

export const conditionColumn = <Row extends LotLine>(): Column<Row> => ({
  label: t("stock.status"),
  filter: true,
  value: (row) => t(`stock.condition.${row.condition}`),
  render: (row) => conditionTag(row.condition),
});
