// Serves HAPI FHIR's validator on a loopback port, with base R4 and the given definitions and no terminology server.
// Usage: Validator.java PORT_FILE OWNER_PID FOLDER_OF_DEFINITIONS. The property "port" selects a fixed port.
// POST a resource as JSON or XML, with an optional Profile header. The response is a JSON list of issues.

import ca.uhn.fhir.context.FhirContext;
import ca.uhn.fhir.context.support.DefaultProfileValidationSupport;
import ca.uhn.fhir.validation.FhirValidator;
import ca.uhn.fhir.validation.ValidationOptions;
import com.google.gson.Gson;
import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import org.hl7.fhir.common.hapi.validation.support.CommonCodeSystemsTerminologyService;
import org.hl7.fhir.common.hapi.validation.support.InMemoryTerminologyServerValidationSupport;
import org.hl7.fhir.common.hapi.validation.support.PrePopulatedValidationSupport;
import org.hl7.fhir.common.hapi.validation.support.SnapshotGeneratingValidationSupport;
import org.hl7.fhir.common.hapi.validation.support.ValidationSupportChain;
import org.hl7.fhir.common.hapi.validation.validator.FhirInstanceValidator;
import org.hl7.fhir.utilities.http.ManagedWebAccess;

void main(String[] arguments) throws IOException {
  ProcessHandle.of(Long.parseLong(arguments[1])).orElseThrow().onExit().thenRun(() -> System.exit(0));
  ManagedWebAccess.setAccessPolicy(ManagedWebAccess.WebAccessPolicy.PROHIBITED);
  FhirValidator validator = build(Path.of(arguments[2]));

  var address = new InetSocketAddress(InetAddress.getByName("127.0.0.1"), Integer.getInteger("port", 0));
  HttpServer server = HttpServer.create(address, 0);
  server.createContext("/", exchange -> respond(validator, exchange));
  server.start();
  Path partial = Files.writeString(Path.of(arguments[0] + ".partial"), "" + server.getAddress().getPort());
  Files.move(partial, Path.of(arguments[0]), StandardCopyOption.ATOMIC_MOVE);
}

FhirValidator build(Path definitions) throws IOException {
  FhirContext context = FhirContext.forR4();
  var packages = new PrePopulatedValidationSupport(context);
  try (var files = Files.newDirectoryStream(definitions)) {
    for (Path file : files) {
      packages.addResource(context.newJsonParser().parseResource(Files.readString(file)));
    }
  }
  // By default, HAPI discards its expanded value sets after ten minutes, and a test run takes longer.
  var cache = ValidationSupportChain.CacheConfiguration.defaultValues().setCacheTimeout(Duration.ofDays(1));
  var module = new FhirInstanceValidator(new ValidationSupportChain(
      cache,
      packages,
      new DefaultProfileValidationSupport(context),
      new CommonCodeSystemsTerminologyService(context),
      new InMemoryTerminologyServerValidationSupport(context),
      new SnapshotGeneratingValidationSupport(context)));
  return context.newValidator().registerValidatorModule(module);
}

void respond(FhirValidator validator, HttpExchange exchange) throws IOException {
  String resource = new String(exchange.getRequestBody().readAllBytes(), StandardCharsets.UTF_8);
  var options = new ValidationOptions().addProfileIfNotBlank(exchange.getRequestHeaders().getFirst("Profile"));
  List<List<String>> issues = new ArrayList<>();
  try {
    for (var message : validator.validateWithResult(resource, options).getMessages()) {
      issues.add(Arrays.asList(
          message.getSeverity().getCode(), message.getLocationString(), message.getMessageId(), message.getMessage()));
    }
  } catch (RuntimeException | Error error) {
    issues.add(List.of("fatal", "", "", error.toString()));
  }
  byte[] body = new Gson().toJson(issues).getBytes(StandardCharsets.UTF_8);
  exchange.sendResponseHeaders(200, body.length);
  exchange.getResponseBody().write(body);
  exchange.close();
}
