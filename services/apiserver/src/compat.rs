//! Former names of released items. Each module here extends the public module that it is named after.

mod root {
    use crate::Config;
    use trireme_service::CommonArgs;

    impl Config {
        #[doc(hidden)]
        #[deprecated(note = "renamed to `process_args`")]
        pub fn process(&self) -> CommonArgs {
            self.process_args()
        }
    }
}
