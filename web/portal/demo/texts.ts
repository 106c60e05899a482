// The texts of the demo's roles page.

const en = {
  "demo.title": "Choose a role",
  "demo.lead": "Each role opens in its own tab, so you can follow one patient from the visit to the payment.",
  "demo.fictional": "Demo with fictional people",
  "demo.network": "Four hospitals run this network on your computer. Riverside treats the patients, Northgate runs a pharmacy, Oak Hill runs a health plan, and St. Anna does research.",
  "demo.starting": "Registering the staff and patients…",
  "demo.loading": "Loading the sample data: {done} of {total} parts are ready…",
  "demo.waiting": "Loading data",
  "demo.unavailable": "Not available",
  "demo.failed": "The sample data for “{name}” could not be loaded. To try again, remove the demo and start a new one.",
  "demo.offline": "The demo is not running. Run “consilium demo”, and reload this page.",
  "demo.extra": "This role needs an optional package. Install it, remove the demo and start a new one:",
  "demo.login": "Log in as {name}",
  "demo.codes": "Codes to try without a scanner",
  "demo.copy": "Copy",
  "demo.copied": "Copied",
  "demo.stop": "To remove the demo, run",
};

const de: Record<keyof typeof en, string> = {
  "demo.title": "Wählen Sie eine Rolle",
  "demo.lead": "Jede Rolle öffnet sich in einem eigenen Tab. So begleiten Sie eine Patientin von der Sprechstunde bis zur Zahlung.",
  "demo.fictional": "Demo mit erfundenen Personen",
  "demo.network": "Vier Krankenhäuser betreiben dieses Netz auf Ihrem Computer. Riverside behandelt, Northgate führt eine Apotheke, Oak Hill betreibt eine Krankenversicherung und St. Anna forscht.",
  "demo.starting": "Personal und Patienten werden angelegt …",
  "demo.loading": "Beispieldaten werden geladen: {done} von {total} Teilen sind fertig …",
  "demo.waiting": "Daten werden geladen",
  "demo.unavailable": "Nicht verfügbar",
  "demo.failed": "Die Beispieldaten für „{name}“ konnten nicht geladen werden. Entfernen Sie die Demo und starten Sie eine neue.",
  "demo.offline": "Die Demo läuft nicht. Führen Sie „consilium demo“ aus und laden Sie diese Seite neu.",
  "demo.extra": "Diese Rolle braucht ein optionales Paket. Installieren Sie es, entfernen Sie die Demo und starten Sie eine neue:",
  "demo.login": "Als {name} anmelden",
  "demo.codes": "Codes zum Ausprobieren ohne Scanner",
  "demo.copy": "Kopieren",
  "demo.copied": "Kopiert",
  "demo.stop": "So entfernen Sie die Demo:",
};

export default { en, de };
