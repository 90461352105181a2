//! Arrow Flight. Each set is a flight of its actors' states, and an upload tells one message per row.

mod batches;
mod get;
mod put;

use arrow_flight::flight_descriptor::DescriptorType;
use arrow_flight::flight_service_server::FlightService;
use arrow_flight::{
    Action, ActionType, Criteria, Empty, FlightData, FlightDescriptor, FlightEndpoint, FlightInfo, HandshakeRequest,
    HandshakeResponse, PollInfo, PutResult, SchemaResult, Ticket,
};
use futures_util::stream::{self, BoxStream, StreamExt};
use ringfleet_config::by_name::NamedSet;
use ringfleet_gateway::{ApiResult, Code, export};
use tonic::{Request, Response, Status, Streaming};

use crate::dispatch::Admitted;

type Answer<T> = Result<Response<T>, Status>;
type Many<T> = BoxStream<'static, Result<T, Status>>;

fn info(set: &NamedSet) -> ApiResult<FlightInfo> {
    let name = &set.view.name;
    let info = FlightInfo::new().try_with_schema(&get::builder(set).schema());
    let info = info.map_err(|error| Code::Unavailable.because(format!("encoding the schema of `{name}`: {error}")))?;
    // An endpoint without a location is on the connection that asked.
    let endpoint = FlightEndpoint::new().with_ticket(Ticket::new(name.clone()));
    Ok(info.with_descriptor(FlightDescriptor::new_path(vec![name.clone()])).with_endpoint(endpoint))
}

impl Admitted {
    async fn describe(&self, descriptor: FlightDescriptor) -> ApiResult<FlightInfo> {
        match (descriptor.r#type(), &descriptor.path[..]) {
            (DescriptorType::Path, [set]) => info(&export::describe(&self.call, set).await?),
            _ => Err(Code::BadRequest.because("the descriptor must be a path with the name of one set")),
        }
    }
}

/// `dispatch` refuses these methods before they get here.
fn unsupported<T>() -> Answer<T> {
    Err(Status::unimplemented("the gateway has no such method"))
}

#[tonic::async_trait]
impl FlightService for Admitted {
    type DoPutStream = Many<PutResult>;
    type DoGetStream = Many<FlightData>;
    type ListFlightsStream = Many<FlightInfo>;
    type HandshakeStream = Many<HandshakeResponse>;
    type DoExchangeStream = Many<FlightData>;
    type DoActionStream = Many<arrow_flight::Result>;
    type ListActionsStream = Many<ActionType>;

    async fn do_put(&self, request: Request<Streaming<FlightData>>) -> Answer<Many<PutResult>> {
        Ok(Response::new(put::start(self.clone(), request.into_inner())))
    }

    async fn do_get(&self, request: Request<Ticket>) -> Answer<Many<FlightData>> {
        self.answer(get::start(self.clone(), request.into_inner())).await
    }

    async fn get_flight_info(&self, request: Request<FlightDescriptor>) -> Answer<FlightInfo> {
        self.answer(self.describe(request.into_inner())).await
    }

    async fn get_schema(&self, request: Request<FlightDescriptor>) -> Answer<SchemaResult> {
        self.answer(async { Ok(SchemaResult { schema: self.describe(request.into_inner()).await?.schema }) }).await
    }

    async fn list_flights(&self, _: Request<Criteria>) -> Answer<Many<FlightInfo>> {
        self.answer(async {
            let sets = export::describe_all(&self.call).await?;
            let flights: Vec<_> = sets.iter().flatten().map(info).collect::<ApiResult<_>>()?;
            Ok(stream::iter(flights).map(Ok).boxed())
        })
        .await
    }

    async fn handshake(&self, _: Request<Streaming<HandshakeRequest>>) -> Answer<Many<HandshakeResponse>> {
        unsupported()
    }

    async fn poll_flight_info(&self, _: Request<FlightDescriptor>) -> Answer<PollInfo> {
        unsupported()
    }

    async fn do_exchange(&self, _: Request<Streaming<FlightData>>) -> Answer<Many<FlightData>> {
        unsupported()
    }

    async fn do_action(&self, _: Request<Action>) -> Answer<Many<arrow_flight::Result>> {
        unsupported()
    }

    async fn list_actions(&self, _: Request<Empty>) -> Answer<Many<ActionType>> {
        unsupported()
    }
}
