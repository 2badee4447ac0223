//! Former names of released items. Each module here extends the public module that it is named after.

pub(crate) mod root {
    use crate::{BandwidthLimit, Error, Upgrade, relay, send_goaway};
    use actix_web::web::Payload;
    use actix_web::{HttpRequest, HttpResponse};
    use hyper::body::Incoming;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `send_goaway`")]
    pub fn retire(http: &HttpRequest) {
        send_goaway(http)
    }

    #[doc(hidden)]
    pub use crate::BandwidthLimit as Pace;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `relay`")]
    pub async fn follow(
        backend_response: http::Response<Incoming>,
        payload: Payload,
        limit: BandwidthLimit,
    ) -> Result<HttpResponse, Error> {
        relay(backend_response, payload, limit).await
    }

    impl Upgrade {
        #[doc(hidden)]
        #[deprecated(note = "renamed to `requested`")]
        pub fn asked(http: &HttpRequest) -> Option<Self> {
            Self::requested(http)
        }
    }
}
