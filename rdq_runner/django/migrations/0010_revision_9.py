from django.db import migrations

from rdq_runner.django.migrations import InstallSchema


class Migration(migrations.Migration):
    dependencies = (("rdq", "0009_revision_8"),)
    operations = (InstallSchema(9),)
