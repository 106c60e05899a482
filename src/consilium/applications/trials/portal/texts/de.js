export default {
  "invited.nav": "Studien für mich",
  "invited.title": "Würden Sie an einer Studie teilnehmen?",
  "invited.lead": "Ihr Krankenhaus fragt Sie, weil Sie Forschung erlauben. Möchten Sie nicht, tun Sie nichts: Niemand erfährt davon, und Sie werden nicht noch einmal gefragt.",
  "invited.none": "Zurzeit fragt Sie niemand.",
  "invited.by": "{who} fragt Sie. Sie können bis zum {date} zusagen.",
  "invited.early": "Die Studie nimmt noch keine Antworten an. Schauen Sie in einigen Tagen wieder nach.",
  "invited.reach": "Ihr Name, und wie man Sie erreicht",
  "invited.told": "Das liest nur {who}. Dort erfahren Sie mehr, und dann entscheiden Sie.",
  "invited.say": "Ja, ich möchte mehr wissen",
  "invited.yes": "Sie haben zugesagt. {who} weiß, wie man Sie erreicht.",
  "invited.back": "Zusage zurücknehmen",
};
