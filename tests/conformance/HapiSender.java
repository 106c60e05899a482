// Sends HL7 v2 messages over MLLP with HAPI HL7v2, and prints the parsed fields of each acknowledgement.
// Usage: HapiSender.java PORT MESSAGE...

import ca.uhn.hl7v2.DefaultHapiContext;
import ca.uhn.hl7v2.HapiContext;
import ca.uhn.hl7v2.app.Connection;
import ca.uhn.hl7v2.model.Message;
import ca.uhn.hl7v2.util.Terser;

void main(String[] arguments) throws Exception {
  try (HapiContext context = new DefaultHapiContext()) {
    Connection connection = context.newClient("127.0.0.1", Integer.parseInt(arguments[0]), false);
    connection.getInitiator().setTimeout(120, TimeUnit.SECONDS);
    for (int index = 1; index < arguments.length; index++) {
      Message reply = connection.getInitiator().sendAndReceive(context.getPipeParser().parse(arguments[index]));
      Terser fields = new Terser(reply);
      IO.println(String.join(" ", reply.getName(), fields.get("/MSA-1"), fields.get("/MSA-2"), fields.get("/ERR-3")));
    }
    connection.close();
  }
  System.exit(0);
}
