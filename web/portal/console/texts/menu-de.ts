export default {
  "menu.console": "Konsole",
  "votes.nav": "Abstimmungen",
  "votes.title": "Abstimmungen",
  "votes.lead": "Die Einrichtungen, die Validatoren betreiben, entscheiden gemeinsam über Änderungen am Netzwerk.",
  "explorer.nav": "Explorer",
  "explorer.title": "Register-Explorer",
  "monitor.nav": "Validatoren",
  "monitor.title": "Validatoren und Replikation",

  "menu.audit": "Revision",
  "flags.nav": "Auffällige Zugriffe",
  "flags.title": "Auffällige Zugriffe",
  "flags.lead": "Ein Hinweis ist ein Anlass nachzufragen. Er belegt kein Fehlverhalten.",
  "disclosures.nav": "Offenlegungen",
  "disclosures.title": "Offenlegungen",
  "emergencies.nav": "Notfälle",
  "emergencies.title": "Notfallzugriffe",
};
