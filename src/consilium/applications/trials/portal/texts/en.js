export default {
  "invited.nav": "Trials for you",
  "invited.title": "Would you take part in a trial?",
  "invited.lead": "Your hospital is inviting you because you allow research. If you are not interested, do nothing. No one will know, and you will not be asked again.",
  "invited.none": "You have no invitations at the moment.",
  "invited.by": "{who} is inviting you. You can say yes until {date}.",
  "invited.early": "The trial is not ready for answers yet. Come back in some days.",
  "invited.reach": "Your name, and how to reach you",
  "invited.told": "Only {who} can read this. They will tell you more, and then you decide.",
  "invited.say": "Yes, I would like to know more",
  "invited.yes": "You said yes. {who} knows how to reach you.",
  "invited.back": "Take it back",
};
