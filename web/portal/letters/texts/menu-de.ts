// The German texts of the menu entries and tasks about withheld letters.

export default {
  "letters.nav": "Zurückgehaltener Brief",
  "letters.title": "Zurückgehaltener Brief",
  "my-letters.nav": "Briefe an Ihre Ärzte",
  "my-letters.title": "Briefe an Ihre Ärzte",
  "my-letters.summary": "Geben Sie einzelne Briefe frei, die ein sensibles Thema erwähnen.",
  "my-letters.task": "Ein Brief über Sie braucht Ihre Freigabe",
};
