// The responses of the routes under /apps/datasets/.

export interface Offer {
  id: string;
  owner: string;
  is_own: boolean;
  title: string;
  about: string;
  fields: string[];
  view: string;
  terms: { codes: string[]; diseases: string[]; regions: string[]; type: string | null; months: number | null };
  visas: string[];
  price: string;
  price_units: number;
  patients_min: number;
  delivery_days: number;
  until_ms: number;
  needs_attestation: boolean;
}

export interface Use {
  aims: string[];
  diseases: string[];
  topics: string[];
  type: string | null;
  region: string | null;
  months: number | null;
  genetic: boolean;
  commercial: boolean;
  for_profit: boolean;
  agrees: string[];
}

export interface Order {
  id: string;
  offer: Offer;
  buyer: string;
  is_own: boolean;
  state: "asked" | "denied" | "open" | "delivered" | "disputed" | "accepted" | "earned";
  use: Use;
  patients: number;
  deliveries_left: number;
  until_ms: number;
}

export interface Dataset {
  columns: string[];
  rows: string[][];
}
