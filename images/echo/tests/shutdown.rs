//! The server must exit on SIGTERM even after the container runtime has exited, or it delays a reboot.

use std::{
    io::{self, BufRead as _, BufReader},
    process::{Command, Stdio},
    time::{Duration, Instant},
};

#[test]
fn sigterm_stops_the_server_when_its_output_is_closed() -> io::Result<()> {
    let mut server = Command::new(env!("CARGO_BIN_EXE_echo")).env("ECHO_PORT", "0").stdout(Stdio::piped()).spawn()?;
    BufReader::new(server.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?).read_line(&mut String::new())?;
    Command::new("sh").args(["-c", &format!("kill {}", server.id())]).status()?;
    let deadline = Instant::now() + Duration::from_secs(120);
    while server.try_wait()?.is_none() && Instant::now() < deadline {
        std::thread::sleep(Duration::from_millis(20));
    }
    server.kill()?;
    assert_eq!(server.wait()?.code(), Some(0));
    Ok(())
}
