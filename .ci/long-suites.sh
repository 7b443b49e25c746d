# shellcheck shell=bash
# The suites that only `.ci/run whole` runs.

step "mirrors from stock servers"
foreign 60m mirrors --ignored
step "code bindings"
integration-tests/bindings/install
foreign 20m centre --ignored bindings::
step "discovery of official clients, and after a failover"
foreign 10m centre --ignored catalog::discovery::
step "AsyncAPI and OpenAPI"
integration-tests/asyncapi/install
foreign 5m centre --ignored catalog::documents::
step "object stores"
foreign 5m remote --ignored
step "OpenTelemetry Collector"
foreign 5m monitoring --ignored
step "official remoting clients with access control and through a proxy"
foreign 10m registration --ignored
foreign 5m access --ignored
foreign 30m relay --ignored
step "the model of pops"
STEPS=1000000 timeout 10m cargo test --workspace --lib state::pops::model::
step "HTTP API"
own 15m api --ignored history::
own 10m api --ignored messages::scale::
foreign 5m api --ignored servers::curl::
own 15m api --ignored servers::messaging::
step "SQL on tiered storage"
own 10m centre --ignored sql::random::
step "Protobuf and Avro from their official libraries"
foreign 10m centre --ignored catalog::formats::
step "archives"
foreign 15m centre --ignored archives::
step "runbooks under load"
foreign 20m runbooks --ignored
step "stock servers"
foreign 10m migration --ignored
FERROMQ_STOCK=5.5.1 foreign 10m migration --ignored
foreign 20m swap --ignored
foreign 5m append --ignored
step "flows with stock servers, and functions that fail"
foreign 10m flows --ignored stock::
own 5m flows --ignored failures::
step "mqadmin, and the HTTP API in front of stock servers"
foreign 10m api --ignored figures::
foreign 10m api --ignored messages::official::
foreign 20m mqadmin --ignored
step "the training for profile-guided optimization"
timeout 20m deploy/train --loads "${CARGO_BIN_EXE_ferromq:?}"
step "soak"
status=0
timeout 20m target/debug/soak --minutes 5 --fault-interval 15 || status=$?
case $status in
  0) ;;
  77) skip "the soak test needs root and loop devices" ;;
  *) exit $status ;;
esac
