"""`edgek node reboot`: reboots hosts one at a time, after moving the pods that can move."""
