// Runs once after axe has loaded, and makes axe discard each element as soon as it has passed a rule.
//
// For example, a button needs only one of seven kinds of name. By default, axe tries all seven and writes a message for each.
// Now it stops at the first name that it finds. An element that fails, or that axe is unsure about, still gets the full report.
{
  const { rules, checks } = axe._audit;
  const checksOf = (entries) => entries.map((entry) => checks[entry.id ?? entry]);
  for (const rule of rules) {
    const [any, all, none] = [rule.any, rule.all, rule.none].map(checksOf);
    // A check with an `after` step compares the elements with each other. That of `region` only lets more elements pass.
    if (rule.pageLevel || (rule.id !== "region" && [...any, ...all, ...none].some((check) => check.after))) continue;
    const passes = (node, context) => {
      const returns = (expected) => (check) => check.runSync(node, {}, context)?.result === expected;
      try {
        return (any.length === 0 || any.some(returns(true))) && all.every(returns(true)) && none.every(returns(false));
      } catch {
        return false; // The check is asynchronous or has failed, and axe's own run handles both cases.
      }
    };
    const gather = rule.gatherAndMatchNodes.bind(rule);
    rule.gatherAndMatchNodes = (context, options) => gather(context, options).filter((node) => !passes(node, context));
  }
  axe.configure({ noHtml: true }); // By default, axe serialises each element that it reports.
}
