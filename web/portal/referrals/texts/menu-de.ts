// The German texts of the referral pages' menu entries and tasks.

export default {
  "referrals.nav": "Überweisungen",
  "referrals.title": "Überweisungen und Aufträge",
  "my-referrals.nav": "Überweisungen",
  "my-referrals.title": "Überweisungen und Laboraufträge",
  "my-referrals.summary": "Sehen Sie nach, ob eine Einrichtung eine Überweisung angenommen, einen Termin vereinbart oder geantwortet hat.",
  "my-referrals.task": "Eine Überweisung oder ein Laborauftrag braucht Ihre Erlaubnis",
  "chart.refer": "Überweisen",
  "refer.record": "Überweisung senden",
};
