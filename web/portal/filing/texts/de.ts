// The German texts for declining chart entries.

export default {
  "filing.intro": "Krankenhäuser und Apotheken tragen Ihre Rezepte und Besuche in Ihre Akte ein. Sie können das bei jeder Einrichtung ablehnen. Andere sehen nicht, was Sie hier wählen.",
  "filing.risk": "Ärztinnen und Ärzte können neue Medikamente nicht mit einem Rezept abgleichen, das fehlt. Was schon in Ihrer Akte steht, bleibt dort und wird aktuell gehalten.",
  "filing.medications": "Meine Rezepte nicht eintragen bei",
  "filing.visits": "Meine Termine und Besuche nicht eintragen bei",
  "filing.save": "Auswahl speichern",
  "filing.saved": "Ihre Auswahl ist gespeichert.",
  "filing.silent": "{institution} hat nicht geantwortet. Deshalb können Sie Ihre Auswahl dort gerade nicht ändern.",
  "filing.changed": "Ihre Auswahl wurde auf einem anderen Gerät geändert. Prüfen Sie sie und speichern Sie erneut.",
};
