// The English texts for declining chart entries.

export default {
  "filing.intro": "Hospitals and pharmacies add your prescriptions and visits to your records. You can ask any of them not to. Other people cannot see what you choose here.",
  "filing.risk": "Doctors cannot check new medicines against a prescription that is left out. What is already in your records stays there and is kept up to date.",
  "filing.medications": "Leave out my prescriptions at",
  "filing.visits": "Leave out my appointments and visits at",
  "filing.save": "Save my choices",
  "filing.saved": "Your choices are saved.",
  "filing.silent": "{institution} did not answer, so you cannot change your choice there at the moment.",
  "filing.changed": "Your choices were changed on another device. Check them and save again.",
};
