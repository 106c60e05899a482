// The home measurements that patients can enter, with their LOINC codes, UCUM units and plausible ranges.

export interface Unit {
  code: string;
  label: string;
  min: number;
  max: number;
  /** The LOINC code, if it depends on the unit. */
  loinc?: string;
}

export interface Measurement {
  loinc: string;
  display: string;
  units: Unit[];
  category?: "laboratory";
}

export const MEASUREMENTS: Record<string, Measurement> = {
  pressure: { loinc: "85354-9", display: "Blood pressure", units: [{ code: "mm[Hg]", label: "mmHg", min: 20, max: 300 }] },
  pulse: { loinc: "8867-4", display: "Heart rate", units: [{ code: "/min", label: "/min", min: 20, max: 300 }] },
  weight: { loinc: "29463-7", display: "Body weight", units: [{ code: "kg", label: "kg", min: 0.3, max: 500 }, { code: "[lb_av]", label: "lb", min: 0.6, max: 1100 }] },
  temperature: { loinc: "8310-5", display: "Body temperature", units: [{ code: "Cel", label: "°C", min: 30, max: 45 }, { code: "[degF]", label: "°F", min: 86, max: 113 }] },
  oxygen: { loinc: "2708-6", display: "Oxygen saturation", units: [{ code: "%", label: "%", min: 50, max: 100 }] },
  glucose: { loinc: "2339-0", display: "Blood glucose", category: "laboratory",
    units: [{ code: "mg/dL", label: "mg/dL", min: 10, max: 1000 }, { code: "mmol/L", label: "mmol/L", min: 0.5, max: 55, loinc: "15074-8" }] },
};

/** Returns a measurement's unit with this code, or else its first unit. */
export const unitOf = ({ units }: Measurement, code = ""): Unit => units.find((unit) => unit.code === code) ?? units[0];
