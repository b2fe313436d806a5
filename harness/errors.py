"""Every error that the harness raises on purpose, sorted by what the reader must do next."""


class AckedError(Exception):
    """The root of all errors of this project."""


class UsageError(AckedError):
    """The input is wrong. Fix the scenario, option or file that the message names (exit code 64)."""


class MissingError(AckedError):
    """Something must be installed or permitted first; the message says what and how."""


class NodeError(AckedError):
    """A machine or the system on it misbehaved; the message names the node and where its log is."""


class DirectoryError(AckedError):
    """A run's directory can't be written. Free some space or choose another directory."""


class DamagedError(AckedError):
    """A recorded file can't be read. The message names the file and the line."""


class PluginError(AckedError):
    """A plugin raised an exception. The message names the plugin, and the cause has the traceback."""


class KilledError(AckedError):
    """The process of the run was killed. Its recording still exists."""


class HarnessError(AckedError):
    """A defect of the harness itself: please report it with the run directory."""


class OperationFailed(AckedError):
    """The operation definitely did not happen and never will.

    This is the only way for a client to report a definite failure. Any other exception, such as a timeout or a
    dropped connection, leaves the outcome unknown.
    """


class DoesNotExist(OperationFailed):
    """The system answered that the table, bucket or key does not exist.

    Do not raise this for data that is unreachable or forbidden, because such data may exist.
    """


class SettingError(ValueError):
    """A setting is unknown or has an invalid value. The scenario parser adds the file and the line.

    `allowed` lists the valid names if the name is wrong, and the valid values otherwise.
    """

    def __init__(self, field: str, message: str, allowed: tuple[str, ...] = ()) -> None:
        super().__init__(message)
        self.field = field
        self.allowed = allowed
