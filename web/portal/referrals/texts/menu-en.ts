// The English texts of the referral pages' menu entries and tasks.

export default {
  "referrals.nav": "Referrals",
  "referrals.title": "Referrals and orders",
  "my-referrals.nav": "Referrals",
  "my-referrals.title": "Referrals and test orders",
  "my-referrals.summary": "See whether a clinic has accepted a referral, booked an appointment or replied.",
  "my-referrals.task": "A referral or test order needs your permission",
  "chart.refer": "Refer",
  "refer.record": "Send the referral",
};
