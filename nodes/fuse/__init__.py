"""A disk that can fail without device-mapper: one file of FUSE under the loop device of a local machine."""
