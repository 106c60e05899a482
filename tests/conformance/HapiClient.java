// Makes ordinary calls with HAPI FHIR's generic client, and prints "ok NAME" or "FAILED NAME: reason" for each.
// Usage: HapiClient.java BASE_URL TOKEN PATIENT_ID

import ca.uhn.fhir.context.FhirContext;
import ca.uhn.fhir.parser.StrictErrorHandler;
import ca.uhn.fhir.rest.api.EncodingEnum;
import ca.uhn.fhir.rest.api.MethodOutcome;
import ca.uhn.fhir.rest.api.PreferReturnEnum;
import ca.uhn.fhir.rest.api.SearchStyleEnum;
import ca.uhn.fhir.rest.api.SummaryEnum;
import ca.uhn.fhir.rest.client.apache.GZipContentInterceptor;
import ca.uhn.fhir.rest.client.api.IGenericClient;
import ca.uhn.fhir.rest.client.interceptor.BearerTokenAuthInterceptor;
import ca.uhn.fhir.rest.gclient.IQuery;
import ca.uhn.fhir.rest.server.exceptions.BaseServerResponseException;
import java.util.List;
import java.util.Objects;
import org.hl7.fhir.r4.model.*;

public class HapiClient {
  static final String SYSTEM = "urn:oid:2.999.7.9";

  final IGenericClient client;
  final String mode;
  final String patient;

  HapiClient(IGenericClient client, String mode, String patient) {
    this.client = client;
    this.mode = mode;
    this.patient = "Patient/" + patient;
  }

  public static void main(String[] arguments) {
    FhirContext context = FhirContext.forR4();
    context.setParserErrorHandler(new StrictErrorHandler());
    for (String mode : List.of("default", "json", "xml", "gzip")) {
      IGenericClient client = context.newRestfulGenericClient(arguments[0]);
      client.registerInterceptor(new BearerTokenAuthInterceptor(arguments[1]));
      switch (mode) {
        case "json" -> client.setEncoding(EncodingEnum.JSON);
        case "xml" -> client.setEncoding(EncodingEnum.XML);
        case "gzip" -> client.registerInterceptor(new GZipContentInterceptor());
        default -> { }
      }
      var calls = new HapiClient(client, mode, arguments[2]);
      calls.writesAndReads();
      calls.bundles();
      calls.searches();
      calls.operationsAndDeletes();
    }
  }

  void writesAndReads() {
    call("metadata", () -> same("4.0.1", client.capabilities().ofType(CapabilityStatement.class).execute().getFhirVersion().toCode()));
    call("create", () -> same(true, client.create().resource(pulse("a")).execute().getCreated()));
    call("conditional create", () -> same(200, client.create().resource(pulse("a")).conditionalByUrl(numbered("a")).execute().getResponseStatusCode()));
    call("update as create", () -> same(true, client.update().resource(pulse("b").setId(id())).execute().getCreated()));
    call("update", () -> same("2", client.update().resource(read().setValue(new IntegerType(70))).execute().getId().getVersionIdPart()));
    call("stale update", () -> same(412, status(() -> client.update().resource(pulse("b").setId(id() + "/_history/1")).execute())));
    call("conditional update", () -> same("2", client.update().resource(pulse("a").setValue(new IntegerType(71))).conditionalByUrl(numbered("a")).execute().getId().getVersionIdPart()));
    call("JSON Patch", () -> {
      client.patch().withBody("[{\"op\": \"replace\", \"path\": \"/valueInteger\", \"value\": 72}]").withId(id()).execute();
      same(72, read().getValueIntegerType().getValue());
    });
    call("read", () -> same(patient, "Patient/" + client.read().resource(Patient.class).withUrl(patient).execute().getIdPart()));
    call("read of elements", () -> same(false, client.read().resource(Observation.class).withUrl(id()).elementsSubset("subject").execute().hasValue()));
    call("conditional read", () -> same(null, client.read().resource(Observation.class).withUrl(id()).ifVersionMatches("3").returnNull().execute()));
    call("vread", () -> same(61, client.read().resource(Observation.class).withUrl(id() + "/_history/1").execute().getValueIntegerType().getValue()));
    call("history", () -> {
      Bundle first = client.history().onInstance(id()).returnBundle(Bundle.class).count(2).execute();
      same(List.of(2, 1), List.of(first.getEntry().size(), client.loadPage().next(first).execute().getEntry().size()));
    });
    call("Prefer minimal", () -> same(null, client.create().resource(pulse("c")).prefer(PreferReturnEnum.MINIMAL).execute().getResource()));
    call("Prefer representation", () -> same("Observation", client.create().resource(pulse("d")).prefer(PreferReturnEnum.REPRESENTATION).execute().getResource().fhirType()));
    call("Prefer OperationOutcome", () -> same("OperationOutcome", client.create().resource(pulse("e")).prefer(PreferReturnEnum.OPERATION_OUTCOME).execute().getOperationOutcome().fhirType()));
  }

  void bundles() {
    call("transaction", () -> {
      Bundle bundle = new Bundle().setType(Bundle.BundleType.TRANSACTION);
      String member = IdType.newRandomUuid().getValue();
      post(bundle, pulse("f")).setFullUrl(member);
      post(bundle, pulse("g").addHasMember(new Reference(member)));
      var entries = client.transaction().withBundle(bundle).execute().getEntry();
      var panel = client.read().resource(Observation.class).withUrl(entries.get(1).getResponse().getLocation()).execute();
      same(new IdType(entries.get(0).getResponse().getLocation()).getIdPart(), panel.getHasMemberFirstRep().getReferenceElement().getIdPart());
    });
    call("batch", () -> {
      Bundle bundle = new Bundle().setType(Bundle.BundleType.BATCH);
      post(bundle, pulse("h"));
      post(bundle, pulse("i").setStatus(null));
      var entries = client.transaction().withBundle(bundle).execute().getEntry();
      same("201 Created", entries.get(0).getResponse().getStatus());
      same("OperationOutcome", entries.get(1).getResponse().getOutcome().fhirType());
    });
  }

  void searches() {
    call("search", () -> same(8, matches(search().execute())));
    if (!mode.equals("gzip")) { // HAPI's interceptor drops the Content-Type of a form that it compresses.
      call("search by POST", () -> same(8, matches(search().usingStyle(SearchStyleEnum.POST).execute())));
    }
    call("paging", () -> same(3, matches(client.loadPage().next(search().count(5).sort().descending("_lastUpdated").execute()).execute())));
    call("count", () -> same(8, search().summaryMode(SummaryEnum.COUNT).execute().getTotal()));
    call("include", () -> same(1L, search().include(Observation.INCLUDE_PATIENT).execute().getEntry().stream().filter(one -> one.getResource() instanceof Patient).count()));
    call("unknown parameter", () -> same(400, status(() -> client.search().byUrl("Observation?colour=red").execute())));
  }

  void operationsAndDeletes() {
    call("$everything", () -> same(true, matches(client.operation().onInstance(patient).named("$everything").withNoParameters(Parameters.class).returnResourceType(Bundle.class).execute()) > 8));
    call("$summary", () -> same(Bundle.BundleType.DOCUMENT, client.operation().onInstance(patient).named("$summary").withNoParameters(Parameters.class).returnResourceType(Bundle.class).execute().getType()));
    call("$match", () -> {
      Patient stranger = new Patient().addIdentifier(new Identifier().setSystem(SYSTEM).setValue("nobody"));
      same(0, matches(client.operation().onType(Patient.class).named("$match").withParameter(Parameters.class, "resource", stranger).returnResourceType(Bundle.class).execute()));
    });
    call("$validate", () -> {
      MethodOutcome result = client.validate().resource(pulse("j")).execute();
      same(false, ((OperationOutcome) result.getOperationOutcome()).getIssue().stream().anyMatch(one -> one.getSeverity() == OperationOutcome.IssueSeverity.ERROR));
    });
    call("delete", () -> {
      client.delete().resourceById(new IdType(id())).execute();
      same(410, status(this::read));
    });
    call("conditional delete", () -> {
      client.delete().resourceConditionalByUrl(numbered("a")).execute();
      same(6, matches(search().execute()));
    });
  }

  String id() {
    return "Observation/" + mode;
  }

  String numbered(String number) {
    return "Observation?patient=" + patient + "&identifier=" + SYSTEM + "|" + mode + number;
  }

  Observation pulse(String number) {
    return new Observation()
        .setStatus(Observation.ObservationStatus.FINAL)
        .addIdentifier(new Identifier().setSystem(SYSTEM).setValue(mode + number))
        .setCode(new CodeableConcept(new Coding("http://loinc.org", "8867-4", null)).addCoding(new Coding(SYSTEM, mode, null)))
        .setSubject(new Reference(patient))
        .setValue(new IntegerType(61));
  }

  Observation read() {
    return client.read().resource(Observation.class).withUrl(id()).execute();
  }

  IQuery<Bundle> search() {
    return client.search().forResource(Observation.class)
        .where(Observation.PATIENT.hasId(patient))
        .and(Observation.CODE.exactly().systemAndCode(SYSTEM, mode))
        .returnBundle(Bundle.class);
  }

  static Bundle.BundleEntryComponent post(Bundle bundle, Resource resource) {
    var entry = bundle.addEntry().setResource(resource);
    entry.getRequest().setMethod(Bundle.HTTPVerb.POST).setUrl(resource.fhirType());
    return entry;
  }

  static int matches(Bundle bundle) {
    return (int) bundle.getEntry().stream().filter(one -> one.getSearch().getMode() == Bundle.SearchEntryMode.MATCH).count();
  }

  static int status(Runnable request) {
    try {
      request.run();
      return 200;
    } catch (BaseServerResponseException error) {
      Objects.requireNonNull(error.getOperationOutcome(), "The error has no OperationOutcome.");
      return error.getStatusCode();
    }
  }

  static void same(Object expected, Object actual) {
    if (!Objects.equals(expected, actual)) {
      throw new IllegalStateException("expected " + expected + ", got " + actual);
    }
  }

  void call(String name, Runnable body) {
    try {
      body.run();
      System.out.println("ok " + mode + " " + name);
    } catch (RuntimeException error) {
      System.out.println("FAILED " + mode + " " + name + ": " + error.toString().replace('\n', ' '));
    }
  }
}
