from django.db import migrations

from rdq_runner.django.migrations import InstallSchema


class Migration(migrations.Migration):
    dependencies = (("rdq", "0020_revision_19"),)
    operations = (InstallSchema(20),)
