"""An application for the file mirror. It appends numbers to a file, and prints each one after its flush."""

import os
import time

with open("count", "a+") as file:  # the working directory is the mirrored one
    file.seek(0)
    number = len(file.readlines())
    while True:
        number += 1
        print(number, file=file, flush=True)
        os.fsync(file.fileno())
        print("saved", number, flush=True)
        time.sleep(0.1)
