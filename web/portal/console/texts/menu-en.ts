export default {
  "menu.console": "Console",
  "votes.nav": "Votes",
  "votes.title": "Votes",
  "votes.lead": "The institutions that run validators decide together on changes to the network.",
  "explorer.nav": "Explorer",
  "explorer.title": "Ledger explorer",
  "monitor.nav": "Validators",
  "monitor.title": "Validators and replication",

  "menu.audit": "Audit",
  "flags.nav": "Unusual access",
  "flags.title": "Unusual access",
  "flags.lead": "A flag is a reason to ask. It does not show that anyone did wrong.",
  "disclosures.nav": "Disclosures",
  "disclosures.title": "Disclosures",
  "emergencies.nav": "Emergencies",
  "emergencies.title": "Emergency access",
};
