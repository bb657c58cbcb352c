//! The program with which `ferret doctor` tries virtual time, snapshots and isolation. It has a second thread, as most
//! real programs do.

use std::{fs, net::TcpStream, thread, time::Duration};

use crate::services::{Error, options::Options};

pub(crate) fn run(options: &Options) -> Result<(), Error> {
    let file: String = options.required("file")?;
    fs::write(&file, "written").map_err(Error::io("write a file"))?;
    if let Some(address) = options.get("connect") {
        // The caller checks its listener.
        let _ = TcpStream::connect(address);
    }

    let sleeper = thread::spawn(move || {
        thread::sleep(Duration::from_secs(3600));
        fs::read(file)
    });
    sleeper.join().expect("the thread does not panic").map(drop).map_err(Error::io("read the file again"))
}
