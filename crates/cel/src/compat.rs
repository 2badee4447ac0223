//! Former names of released items. Each module here extends the public module that it is named after.

pub(crate) mod authorizer {
    use crate::authorizer::{AccessDecision, AccessRequest};

    #[doc(hidden)]
    #[deprecated(note = "renamed to `AccessRequest`")]
    pub type Question = AccessRequest;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `AccessDecision`")]
    pub type Answer = AccessDecision;
}

mod root {
    use crate::Error;

    impl Error {
        #[doc(hidden)]
        #[deprecated(note = "renamed to `rejection_message`")]
        pub fn refusal(&self) -> String {
            self.rejection_message()
        }
    }
}
