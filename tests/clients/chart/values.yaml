# The text that the Pods serve.
text: one
# Whether the pre-install and pre-upgrade hook succeeds.
welcome: true
